from catalog import Files as Client
