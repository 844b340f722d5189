"""What the RDB codecs (api.Codec) of the probabilistic types and time series share."""

from typing import Any

from gossamer.modules.api import Codec, FieldReader, FieldWriter
from gossamer.rdb.input import Input
from gossamer.rdb.output import Output


def require(condition: bool, what: str) -> None:
    if not condition:
        raise ValueError(f"invalid {what}")


def write_unsigned(writer: FieldWriter, *numbers: int) -> None:
    for each in numbers:
        writer.unsigned(each)


class RoundTripCodec(Codec):
    """A codec that copies a value by encoding and decoding it. `read` gets the version 0 for that."""

    def copy(self, content: Any) -> Any:
        output = Output()
        self.write(FieldWriter(output), content)
        return self.read(FieldReader(Input(output.drain())), 0)
