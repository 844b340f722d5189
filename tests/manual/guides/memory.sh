#> # Size a server's memory
configure 6379
systemctl start
cli -e SET order:1 paid
#> ## Choose what happens at the limit
POLICY=allkeys-weighted
#> ## Would more memory help?
gossamer stat "$SERVER" 1 1 | grep mis-evt%
#> ## Watch it
systemctl restart
expect "maxmemory 3221225472 maxmemory-policy allkeys-weighted paid" \
    cli <<< $'CONFIG GET maxmemory\nCONFIG GET maxmemory-policy\nGET order:1'
