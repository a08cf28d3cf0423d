title: Gunicorn with Flask
packages: [gunicorn, python3-flask]
units: [app]
state: disk
