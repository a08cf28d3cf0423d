seq 100 >/var/www/html/small.txt
seq 200000 >/var/www/html/large.txt
