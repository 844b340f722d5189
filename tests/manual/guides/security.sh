#> ## Set a password
ip address add 10.0.0.5/32 dev lo
ip address add 10.0.0.6/32 dev lo
CERTS=$PWD
configure 6379
systemctl start
#> Before you close the plain port
SERVER="rediss://127.0.0.1:6380?ssl_ca_certs=$CERTS/ca.crt"
#> ## Other cases
systemctl restart
tls() { gossamer cli -p 6380 --tls --cacert ca.crt "$@" 2>&1; }
listens() { (: > "/dev/tcp/$1/$2") 2> /dev/null && echo yes || echo no; }
expect default cli ACL WHOAMI
REDISCLI_AUTH= tls PING | grep -E 'NOAUTH|WRONGPASS'
REDISCLI_AUTH=$(cat ~/app.password) expect OK tls --user app SET order:1 paid
REDISCLI_AUTH=$(cat ~/app.password) tls --user app FLUSHALL | grep NOPERM
expect yes listens 10.0.0.5 6380
expect no listens 10.0.0.6 6380
expect no listens 127.0.0.1 6379
