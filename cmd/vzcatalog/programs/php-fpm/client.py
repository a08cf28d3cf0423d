from catalog import Counter


class Client(Counter):
    path = "/index.php"
