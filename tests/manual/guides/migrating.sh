#> # Move from Redis or Valkey
for port in 6381 6380 6379; do configure $port "requirepass secret$port"; systemctl start; done
OLD=redis://:secret6379@127.0.0.1:6379 NEW=redis://:secret6380@127.0.0.1:6380
gossamer cli -e -u "$OLD" SET order:1 paid
#> ## Switch
gossamer cli -e -u "$OLD" SET order:2 open
#> ## Copy from a managed service
grep 'has stayed paused' copy.log
expect "paid open" gossamer cli -u "$NEW" MGET order:1 order:2
OLD=$NEW NEW=redis://:secret6381@127.0.0.1:6381
#> ## Other ways
expect "paid open" gossamer cli -u "$NEW" MGET order:1 order:2
