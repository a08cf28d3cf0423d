from catalog import Counter


class Client(Counter):
    port = 8080
