#> # Backup stores
default_server
STORE=encrypted
#> ### Rotate the key
gossamer cli SET rotated yes
#> ## When a store is unavailable
gossamer compare encrypted 127.0.0.1:6379 --key-file backup.key
