from catalog import Files


class Client(Files):
    port = 6081
