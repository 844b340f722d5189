#> # The cluster tool
default_server
#> If keys are lost
gossamer cli -e -c -p 7000 set '{3560}moved' 1    # in slot 0
gossamer cli -e -c -p 7000 set deleted 1
gossamer restore 127.0.0.1:7000 source.rdb
gossamer cli -e -c -p 7000 del '{3560}moved'
gossamer cli -e -c -p 7000 del deleted
#> Keys with newer values keep them
expect 1 gossamer cli -c -p 7000 del '{3560}moved'
expect 0 gossamer cli -c -p 7000 exists deleted
