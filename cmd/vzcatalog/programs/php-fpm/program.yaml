title: PHP-FPM behind nginx
packages: [php8.4-fpm, nginx]
units: [php8.4-fpm, nginx]
state: disk
