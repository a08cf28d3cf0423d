from catalog import Zone as Client
