#> ### Switch over
expect paid gossamer cli -u "$B" GET order:1
#> ### Lose the active site
if gossamer cli -e -u "$A" SET order:2 open; then echo "failed: the old site takes writes"; exit 1; fi
#> ### Bring it back
expect "paid paid paid" gossamer cli -u "$A" MGET order:1 order:2 order:3 order:4
while kill -0 "$(cat b/pid)" 2> /dev/null; do sleep 0.05; done
#> The saved file has `order:3`
expect 0 gossamer cli -u "$B" EXISTS order:3
#> End the drill
expect "paid paid paid paid" gossamer cli -u "$A" MGET order:1 order:2 order:3 order:4
