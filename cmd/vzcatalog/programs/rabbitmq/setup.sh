rabbitmqctl add_user shop catalog
rabbitmqctl set_permissions shop '.*' '.*' '.*'
