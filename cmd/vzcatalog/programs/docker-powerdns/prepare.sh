systemctl disable --now nginx
echo 'stream { server { listen 53; listen 53 udp; proxy_responses 1; proxy_pass server:53; } }' >>/etc/nginx/nginx.conf
