#> # Connecting
default_server
#> `read-only` guards against mistakes
gossamer cli -e @local set greeting hello 2>&1 | grep 'read-only target'
