"""Small values as their real producers wrote them: PHP 8.2, igbinary 3.2, OpenJDK 17, protoc 3.21 and lz4."""

import base64
import zlib


def unpacked(text):
    return zlib.decompress(base64.b64decode(text))


# An array with an object twice, a list and its alias, an enum case twice, and scalars.
PHP = (
    b'a:9:{s:3:"min";i:-9223372036854775808;s:4:"cart";O:4:"Cart":3:{s:2:"id";i:7;s:8:"\x00*\x00items";'
    b'a:2:{i:0;s:4:"\xc3\xa9";";i:1;d:1.5;}s:11:"\x00Cart\x00owner";N;}s:5:"again";r:3;i:5;s:2:"\xff'
    b'\x00";s:4:"list";a:2:{i:0;b:1;i:1;b:0;}s:5:"alias";R:11;s:4:"suit";E:11:"Suit:Hearts";s:3:"inf";d'
    b':-INF;s:4:"last";r:14;}'
)
IGBINARY = (
    b"\x00\x00\x00\x02\x14\t\x11\x03min!\x80\x00\x00\x00\x00\x00\x00\x00\x11\x04cart\x17\x04Cart\x14"
    b'\x03\x11\x02id\x06\x07\x11\x08\x00*\x00items\x14\x02\x06\x00\x11\x04\xc3\xa9";\x06\x01\x0c?\xf8'
    b'\x00\x00\x00\x00\x00\x00\x11\x0b\x00Cart\x00owner\x00\x11\x05again"\x01\x06\x05\x11\x02\xff\x00'
    b"\x11\x04list%\x14\x02\x06\x00\x05\x06\x01\x04\x11\x05alias%\x01\x03\x11\x04suit\x17\x04Suit'\x11"
    b'\x06Hearts\x11\x03inf\x0c\xff\xf0\x00\x00\x00\x00\x00\x00\x11\x04last"\x04'
)
# An object that implements Serializable.
PHP_CUSTOM = b'a:1:{i:0;C:6:"Legacy":10:{own}format}}'
IGBINARY_CUSTOM = b"\x00\x00\x00\x02\x14\x01\x06\x00\x17\x06Legacy\x1d\nown}format"
# [[], $list, $list, "", 300, -70000, &$text, &$text, $cart, $cart, new Cart]
IGBINARY_REPEATS = (
    b"\x00\x00\x00\x02\x14\x0b\x06\x00\x14\x00\x06\x01\x14\x02\x06\x00\x06\x01\x06\x01\x06\x02\x06\x02"
    b"\x01\x02\x06\x03\r\x06\x04\x08\x01,\x06\x05\x0b\x00\x01\x11p\x06\x06%\x11\x01x\x06\x07%\x01\x03"
    b"\x06\x08\x17\x04Cart\x14\x03\x11\x02id\x06\x07\x11\x08\x00*\x00items\x14\x02\x06\x00\x11\x04\xc3"
    b'\xa9";\x06\x01\x0c?\xf8\x00\x00\x00\x00\x00\x00\x11\x0b\x00Cart\x00owner\x00\x06\t"\x04\x06\n\x1a'
    b"\x01\x14\x03\x0e\x02\x06\x07\x0e\x03\x01\x05\x0e\x05\x00"
)
PHP_SESSION = (
    b'user|s:3:"a|b";cart|O:4:"Cart":3:{s:2:"id";i:7;s:8:"\x00*\x00items";a:2:{i:0;s:4:"\xc3\xa9";";i:1'
    b';d:1.5;}s:11:"\x00Cart\x00owner";N;}again|r:2;at|i:1700000000;'
)
JAVA_LONG = (
    b"\xac\xed\x00\x05sr\x00\x0ejava.lang.Long;\x8b\xe4\x90\xcc\x8f#\xdf\x02\x00\x01J\x00\x05valuexr"
    b"\x00\x10java.lang.Number\x86\xac\x95\x1d\x0b\x94\xe0\x8b\x02\x00\x00xp\x00\x00\x01\x8b\xcf\xe5h"
    b"\x00"
)
# A LinkedHashMap with an object that refers to itself, collections and arrays.
JAVA_OBJECTS = unpacked(
    "eNrtVV9oW1UY//J37RK17XBDNPUlnRa6RGudf0Lt0sZqRtpps6q0IjtNTpLb3Nwbzzk3SZ3MDNQKgg63DsccjLHBdK0DBa0FsXMP"
    "Cs6H7VFQh4JDpU+CE/ag37k3yW3s2Oq7F+7h/Pl+v+/P+b7vzK+AhzPYMk1KJGQIRQ0lFC1P008Snhshxb7l0efb1OVrTnBMgI+k"
    "UpTzXSxNWYVBu42pSXs2fHfu/OY9F13gHIaNqk7SwyQldBaHVpFjlOd0NV0pDuwA+fnLLTi24e8T4DY4ZWiHNxkcx9ktvWcfWlIW"
    "Wp3gnQAvciglOgSeLCNpOowG5wijCXBrpEAFdCSkIWGVaNlwUjBFy0bwjOkqnrUkksExnMkdTtWMtSNVRCqmtkHC6YeBU75XOw+8"
    "h07uBKeCJr7yt/U5INp/4cK3AvwT+vkzy9WV45+vLFb3mUhJC7WvAwDpbjUDIu0IPa4ZhdWHRQGeaGwkPvoi7MNggIdkiaKZC16P"
    "pAmMa4JmKev46fjJq/tnH0aT4uApEdWgqKDNlhs1ClOUvT4/F/AduvymU6pAVQ4k22RfS5QxMpNQuKjsvxQ48hU55pJ0bq68RE1x"
    "Z9ktRwEOwpvYY7oxpdLqx1/u7M5fc6MRsboR0uT2HW7Lswo6IuPMEd1lqx3SVZXinekaD45rBT2tZBSCfEkqqoF3Lr59tDruNAPW"
    "c3OMvX/HIFS/eeFqJ1qTAEdKwGbr3iU8bItFKkXelJu7GZWav3/3qYNzK7OTLhmqoum4Ax1n6IOLU8HX5DNilmKvzR1e/LTPxJT9"
    "Ml1rySuhHKGtSqFgCGloM4G0J0nZs2+d+eTRO0+3m3F3CZI1w+5qhD3PZTy7JGHDolIFeTemdC1lMEY1adlWm9jeRx31aa380kd+"
    "6Dg2293vAlccfJxmC3g2Qng+Dv7aKplTMmISWmpLLuD+yVVhtNnDa9iDSQsTMX24Df+7DFaH39y4BnysPBDtPfqIqOdsGzoY+m8c"
    "d29PHHjuYHc/pkJTn8GUuve6TKqeyvPQGMU5I5pI4DIzfrqn5+vp3810cvMZDTMqfP1QmOhwEzqYRICVan3r1Rgc1bUMUZiE0jd6"
    "ryT3fuGz6mDbuikkdrHzxKEPYhMvW9gHb4CNTnGEpsTTBjVoWmJzTNew+hl6P2QMjP1s9RcuiJD9Zfs6uHaVNbOWV5E98OPZzxYK"
    "+vv1GwVZJGZm32eOff/v3XhPLu6RQ3exiMXv5ToTNL22jWEJ+M/9+di2rulfXDJtsUsUioQRTP1/t8P6fqTR7GwlqMKtYPFj+Ton"
    "4yNLe7aWfvvoVP32nPLhs/qTZ2pGUEtscP6PLX95W3ZftsVAwAZuvrdSZFOtEZjvR+0ZXrj0zJVfA3ufaGCk+tuLFfgHIjyh2w=="
)
# An array of dates, times, a decimal, a UUID, a class, an Externalizable and a proxy.
JAVA_VALUES = unpacked(
    "eNplUk1oE0EUfrv5LUk0WDUUCYpErJfkKuSWBszW0Ihp/Quik3S6mbA7q7tvk21FoaBe6sGDFXtqDx4UcrD2Jt49KHoXwVoQvQjW"
    "HrS0WGc3SUPxwc7Oe/O9933z3rR/QMA2YbBSbJAmSWuEq+lStUFrmH34/tJi3DqlyQDODQCIWCbs81A2Mi2dJ0jrjVnp7GUc8rmQ"
    "VhhAmvvwtX7LEciYh0Sm03SZmvNX7746crzwMuoBY6IkAC2vu7+AY92EO+BvhUSV0Hc52fPDgY7/azfgl2SBAX8vEJOgY1fcxWU9"
    "6LHqBOvpHFPztMZ0oo2/OXRxc3a45ANZgYBVIxotQpBxvEA0hMPezTNuTkbkKBypSs2sY0K835IxW69S8357Phl5tDrX64jvP8Zu"
    "9oPtxaPPs1tJHwQVCFcZjhg2RwUGxLZIuYp1BQanmGnhmMFnqGnkppEKDgWimtGiFpYp5phICFpM5bZegQGdqJyhPUkR5ErOcRsQ"
    "3enb3+63I4YpztsbiT/B8PhqT+l++fqLa1vftpcTS6n1tc/oOHuHOTGh5F8v+H4/0e9lZJBHhQ5KhAymChnWKER0Y9fzCrom98ib"
    "e3pVRpNxdenn09Mz2ZWcp0CQBcqpUouH8fHK5qeNtc478IsiIQRJqLktthIc6Fc5b3NOqhoVc0j0oyad0sTbTJ8zDWf6y8mPx97F"
    "R97KIBVBqiOc6IzSRWa6yIzCm0aNIDN4gfBJzZ2sK8dXThUWmkNnnpHhZU/iPzrbCes="
)
# Two ZonedDateTime, and an OffsetDateTime between them.
JAVA_ZONES = (
    b"\xac\xed\x00\x05ur\x00\x13[Ljava.lang.Object;\x90\xceX\x9f\x10"
    b"s)l\x02\x00\x00xp\x00\x00\x00\x03sr\x00\rjava.time.Ser\x95]\x84"
    b'\xba\x1b"H\xb2\x0c\x00\x00xpw\x19\x06\x00\x00\x07\xe8\x02\x1d\r\xfa\x04\x07\x00\x0cEurope/'
    b"Parisxsq\x00~\x00\x02w\n\n\x00\x00\x07\xe8\x02\x1d\r\xfa\xf2xsq\x00~\x00\x02w"
    b"\x0c\x06\x00\x00\x07\xe8\x02\x1d\r\xfa\x00\x08\x00x"
)
PROTOBUF = (
    b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x12\x02hi\x1a\x07\n\x03A-1\x10\x02\x1a\x07\n\x03B-2"
    b"\x10\x01!\x00\x00\x00\x00\x00\x00)@(\xfd\xff\xff\xff\xff\xff\xff\xff\xff\x012\x02\xff\x00=\xcd"
    b"\xcc\xcc=\xe0\x12\x80\xe2\xcf\xaa\x06"
)
# A JSON array of 40 times "abc".
LZ4 = b'\x04"M\x18d@\xa7\x11\x00\x00\x00\x7f["abc",\x06\x00\xd2Pabc"]\x00\x00\x00\x00\r\x95\x1b&'
# References on both sides of a Serializable object that calls serialize(); the second one encodes the result.
PHP_NESTED = (
    b'a:7:{s:5:"first";O:1:"U":2:{s:1:"v";s:3:"eve";s:1:"w";N;}s:5:"token";C:1:"T":22:{a:2:{i:0;'
    b'i:1;i:1;i:2;}}s:6:"author";O:1:"U":2:{s:1:"v";s:3:"ada";s:1:"w";N;}s:8:"reviewer";O:1:"U":'
    b'2:{s:1:"v";s:3:"bob";s:1:"w";N;}s:5:"owner";r:9;s:5:"early";r:2;s:4:"same";r:5;}'
)
PHP_NESTED_ENCODED = (
    b'a:7:{s:5:"first";O:1:"U":2:{s:1:"v";s:3:"eve";s:1:"w";N;}s:5:"token";C:1:"Z":32:{YToyOntpO'
    b'jA7aToxO2k6MTtpOjI7fQ==}s:6:"author";O:1:"U":2:{s:1:"v";s:3:"ada";s:1:"w";N;}s:8:"reviewer'
    b'";O:1:"U":2:{s:1:"v";s:3:"bob";s:1:"w";N;}s:5:"owner";r:9;s:5:"early";r:2;s:4:"same";r:5;}'
)
# [map, node], where map = {list: [node, map]} and node.owner is the list.
JAVA_CYCLES = unpacked(
    "eJxb85aBtbSIQTjaJyuxLFEvJzEvXc8/KSs1ucR6wrmI+QLFmjlMDAwVBQwMDEzFRQyCYFWlJZk5eh6JxRm+iQWs7LcOHhZLuMjM"
    "wOTGwJWTn5jilphckl/kycBZklGUWpyRn5NSUWDvwAACPOUcQFIAiBlLGFhyMotLgGYKI8x0LCpKrPQBClc0XpKdeTxxLjMDoycD"
    "S3FmVSrECeUsUIcwe6n4bWq1Wn1Z+FUUEwOjDwNrfnlealEJgxDYI/ogj+hDPVJRUMhQx8AGIpgrKkAUJwCeWkmo"
)
# writeLong(7), "a" twice, reset(), "b" twice, and 1,500 zero bytes.
STREAM_OF_JAVA = unpacked("eJxb85aBtZyDAQLYSxgYEwsZ6hgYKoGsJDCrioGBhWEUjIJRMHIBsBBgvDPQjhgFtAMALnQH/g==")
# port=1, with the default host=db.
JAVA_PROPERTIES = unpacked(
    "eJxb85aBtbiIQSQrsSxRr7QkM0cvoCi/ILWoJDO12FLoQlWBmd0MJgZGHwaOlNS0xNKckuISBjEfkGp9kGp9hGrriiIGYYQxHonF"
    "GSWJSTmpwrv5VRW9nuxgZmByY+DKyU9McUtMLskv8mTgLMkoSi3OyM9JqSiwd2AAAaZyDiDJDMSMJQwsBflFJSUMjIYVxYUMdQwM"
    "WNVk5BcD1TClJFUUAABRtToF"
)
# An object whose writeObject does not call defaultWriteObject.
JAVA_SELF_WRITTEN = unpacked(
    "eJxb85aBtbiIgdVLxb887/pL9siwWU+NmBmYfBhYU3MTM3NKGIR8shLLEvVzEvPS9YNLijLz0q19GFjyEnNTCxnqGBgrCkoYmBMd"
    "kkBkSmIFACgLGS4="
)
