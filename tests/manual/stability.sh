#> # Public interface
default_server
gossamer cli -e EVAL "for i = 1, 12000 do redis.call('SET', 'job:' .. i, 1) end" 0
#> ## Stored data opens whole
expect 12000 echo "$jobs"
expect 12000 awk '/OK/ {print $2}' <(gossamer keys count 127.0.0.1:6379 'job:*')
