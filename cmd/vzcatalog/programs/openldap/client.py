import ldap3

from catalog import payload

BASE = "dc=example,dc=com"


class Client:
    def __init__(self, address):
        server = ldap3.Server(address, get_info=ldap3.NONE)
        self.ldap = ldap3.Connection(server, "cn=admin," + BASE, "catalog", auto_bind=True, raise_exceptions=True)

    def request(self, n):
        self.ldap.modify(BASE, {"description": [(ldap3.MODIFY_ADD, [f"{n} {payload(n)[:32]}"])]})

    def stored(self):
        self.ldap.search(BASE, "(objectClass=*)", ldap3.BASE, attributes=["description"])
        values = set(self.ldap.response[0]["attributes"]["description"])
        assert values == {f"{n} {payload(n)[:32]}" for n in range(1, len(values) + 1)}, values
        return len(values)
