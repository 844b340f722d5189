"""`gossamer rdb`, `check-rdb` and `check-aof`: analysis, conversion and repair of files."""
