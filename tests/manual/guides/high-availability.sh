#> ## Start the group
PASSWORD=$(openssl rand -hex 32)
#> Start each server
for host in 10.0.0.1 10.0.0.2 10.0.0.3; do
    ip address add $host/32 dev lo
    mkdir $host
    gossamer serve redis.conf --bind $host --dir $host --pidfile pid --logfile log --daemonize yes
done
#> Then switch off
gossamer cli -e -p 6380 SET order:3 paid    # it waits for the handover
until gossamer quorum status 10.0.0.1:6379; do sleep 0.2; done
primary=$(gossamer cli -h 10.0.0.1 -p 26379 SENTINEL GET-MASTER-ADDR-BY-NAME mymaster | head -n 1)
kill -9 "$(cat "$primary/pid")"
#> The member rejoins
expect OK gossamer cli -p 6380 SET order:4 paid
expect "paid paid paid paid" gossamer cli -p 6380 MGET order:1 order:2 order:3 order:4
