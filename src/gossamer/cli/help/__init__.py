"""Help texts and man pages, both made from the declarations of the subcommands."""
