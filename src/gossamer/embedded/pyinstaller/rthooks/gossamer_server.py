"""PyInstaller runs this before the application's own code, which must not run in the server's process."""

from gossamer.embedded.frozen import freeze_support

freeze_support()
