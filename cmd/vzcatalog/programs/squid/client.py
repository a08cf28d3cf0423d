from catalog import Files


class Client(Files):
    port = 3128

    def __init__(self, address):
        super().__init__(address)
        self.prefix = "http://" + address
