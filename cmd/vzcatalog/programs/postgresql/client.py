import psycopg2

from catalog import Table


class Client(Table):
    def __init__(self, address):
        self.connection = psycopg2.connect(host=address, user="shop", password="catalog")
