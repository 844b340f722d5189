"""Where backups are kept: directories, SFTP and object stores, with encryption."""
