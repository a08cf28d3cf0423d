import pymysql

from catalog import Table


class Client(Table):
    def __init__(self, address):
        self.connection = pymysql.connect(host=address, user="shop", password="catalog", database="shop")
