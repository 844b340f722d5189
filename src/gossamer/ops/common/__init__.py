"""What every tool uses: targets, connections, discovery, console output."""
