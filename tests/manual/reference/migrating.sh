#> ## Importing into a cluster
default_server
gossamer cli -e SET order:1 paid
gossamer cluster up --shards 3 --replicas 0
SERVER=127.0.0.1:6379 CLUSTER=127.0.0.1:7000
#> It copies the keys, checks them,
expect paid gossamer cli -c -p 7000 GET order:1
