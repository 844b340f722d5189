#> ## Recover from a lost majority
for port in 7002 7003; do kill -9 "$(cat "member-$port/pid")"; done
while gossamer cli -p 7001 info replication | grep -E 'quorum_state:serving|group_primary:127'; do sleep 1; done   # until it notices
rm -r member-7002 member-7003
SURVIVOR=127.0.0.1:7001
#> - A difference that is marked
gossamer config diff 127.0.0.1:7001 | grep user:reports
expect "" gossamer cli -e -p 7001 acl getuser shop
