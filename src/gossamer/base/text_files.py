"""Text files as editors save them: with a byte order mark, in UTF-16, or with carriage returns as line ends."""

from typing import Final

UTF8_MARK: Final = b"\xef\xbb\xbf"


def plain_text(content: bytes) -> bytes:
    """The content without a byte order mark, UTF-16 as UTF-8, and with a line feed at the end of each line.

    Other bytes are kept: passwords and comments may be in any encoding.
    """
    if content.startswith((b"\xff\xfe", b"\xfe\xff")):
        content = content.decode("utf-16", "replace").encode()
    content = content.removeprefix(UTF8_MARK)
    # In a file that has line feeds, a carriage return is whitespace, as in Redis.
    return content if b"\n" in content.rstrip() else content.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
