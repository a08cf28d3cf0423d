<?php
if ($_SERVER['REQUEST_METHOD'] === 'POST') {
    file_put_contents('/var/www/count', '.', FILE_APPEND | LOCK_EX);
}
echo filesize('/var/www/count');
