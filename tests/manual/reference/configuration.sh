#> # Configuration
default_server
#> The server's user must be able to create the new file
grep -i resetstat json.log
#> A comment must be on a line of its own
gossamer serve typo.conf 2>&1 | grep "did you mean 'slaveof'"
