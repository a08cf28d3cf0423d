from catalog import Counter


class Client(Counter):
    port = 8080
    path = "/count.jsp"
