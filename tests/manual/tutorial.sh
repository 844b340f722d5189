#> It prints `hello
expect "hello" gossamer cli -p 7379 GET greeting
expect "Ada 3" gossamer cli -p 7379 HMGET session:ada name cart
# A second reader finds the port taken, and cannot write there.
(unset tutorial; eval "$(grep -m 1 '^cd .* gossamer serve' "$PAGE")" || true; test -z "${tutorial:-}")
#> Stop the archiver,
expect "" gossamer cli -p 7379 GET order:1
#> ## Move to a cluster
expect paid gossamer cli -p 7379 GET order:100
#> ## Clean up
expect paid gossamer cli -c -p 7000 GET order:100
gossamer cli -p 7000 INFO server | grep redis_version:8.8
