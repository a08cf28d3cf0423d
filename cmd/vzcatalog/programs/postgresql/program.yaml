title: PostgreSQL
packages: [postgresql-17]
client_packages: [python3-psycopg2]
units: [postgresql@17-main]
state: disk
