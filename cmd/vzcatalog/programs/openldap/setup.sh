debconf-set-selections <<'ANSWERS'
slapd slapd/domain string example.com
slapd slapd/password1 password catalog
slapd slapd/password2 password catalog
ANSWERS
dpkg-reconfigure -f noninteractive slapd
