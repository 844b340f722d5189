#> ## Before you run an example
mkdir data
gossamer serve --dir data --pidfile pid --daemonize yes
gossamer cli -e SET order:1 paid
gossamer cli SHUTDOWN
while [ -e data/pid ]; do sleep 0.05; done
#> ## Choose a topology
until gossamer cli -e PING; do sleep 0.1; done
expect paid gossamer cli GET order:1
gossamer cli -e CONFIG REWRITE
