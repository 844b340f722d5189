"""FT.AGGREGATE, FT.CURSOR and expressions."""

import contextlib
import random
import shlex
import time

import pytest

import gossamer
from gossamer.base.errors import CommandError
from gossamer.modules.search.aggregate.dates import WRITERS, parsetime, timefmt
from gossamer.modules.search.aggregate.expressions import Expression, Scope
from gossamer.modules.search.aggregate.functions import FUNCTIONS, OPERATORS
from gossamer.modules.search.aggregate.values import MISSING, Budget
from support.in_process.engines import new_client
from support.stack import StackProcess

SETUP = """FT.CREATE i SCHEMA t TEXT g TAG s TAG SORTABLE n NUMERIC SORTABLE m NUMERIC
HSET d1 t "red fox" g a,b s X n 1 m 1.50 x 10
HSET d2 t red g a s x n 2 m 10
HSET d3 t blue g a s Y n 3 m 2
HSET d4 n 4
FT.CREATE j ON JSON SCHEMA $.t[*] AS t TAG
JSON.SET j1 $ '{"t":["x","y"],"p":10}'
JSON.SET j2 $ '{"t":["z"],"p":9}'"""


@pytest.fixture
def client():
    client = new_client()
    for line in SETUP.splitlines():
        client.call(*shlex.split(line))
    return client


def shown(value):
    if isinstance(value, list):
        return "[" + " ".join(map(shown, value)) + "]"
    return value.decode() if isinstance(value, bytes) else str(value)


def test_sums_are_rounded_alike_by_every_python(client):
    for index, value in enumerate(("1e16", "1", "-1e16")):
        client.call("HSET", f"sum{index}", "g", "sum", "n", value)
    reply = client.call(*"FT.AGGREGATE i @g:{sum} GROUPBY 0 REDUCE SUM 1 n AS s REDUCE AVG 1 n AS a".split())
    assert shown(reply.plain()) == "[1 [s 0 a 0]]"


def cases(text):
    return [line.strip().split(" -> ") for line in text.strip().splitlines()]


@pytest.mark.parametrize(("arguments", "expected"), cases("""
    i * LIMIT 0 0 -> [4]
    i none GROUPBY 0 REDUCE COUNT 0 -> [0]
    i red LOAD 6 @__key m AS price s x -> [2 [__key d1 price 1.5 s X x 10] [__key d2 price 10 s x]]
    i * LOAD * LIMIT 3 5 -> [4 [n 4]]
    i * SORTBY 2 @m DESC -> [4 [m 10] [m 2] [m 1.5] []]
    i * SORTBY 4 @s ASC @n DESC MAX 2 -> [4 [s x n 2] [s x n 1]]
    i * FILTER exists(@m)&&@m>1.7 APPLY @m*2 AS m -> [2 [m 20] [m 4]]
    i * GROUPBY 1 @s REDUCE COUNT 0 AS c -> [3 [s x c 2] [s y c 1] [s None c 1]]
    i red APPLY split(@g) AS p GROUPBY 1 @p REDUCE TOLIST 1 n AS l -> [2 [p a l [1 2]] [p b l [1]]]
    i * GROUPBY 0 REDUCE AVG 1 @m REDUCE STDDEV 1 n AS d -> [1 [__generated_aliasavgm 4.5 d 1.29099444874]]
    i * GROUPBY 0 REDUCE QUANTILE 2 n 0.6 AS q REDUCE FIRST_VALUE 4 n BY m DESC AS f -> [1 [q 3 f 2]]
    i * GROUPBY 0 REDUCE COUNT_DISTINCT 1 g AS c REDUCE MIN 1 m AS a REDUCE MAX 1 m AS b -> [1 [c 2 a 1.5 b 10]]
    i red GROUPBY 0 REDUCE RANDOM_SAMPLE 2 s 1 AS r REDUCE SUM 1 m AS t -> [1 [r [x] t 11.5]]
    i red|fox VERBATIM APPLY matched_terms() AS w -> [2 [w [fox red]] [w [red]]]
    i blue ADDSCORES SCORER DOCSCORE APPLY @__score+$p AS r PARAMS 2 p 4 DIALECT 2 -> [1 [__score 1 r 5]]
    j * LOAD 4 t $.p AS p SORTBY 1 @p -> [2 [t z p 9] [t x p 10]]
    j @t:{x} LOAD 1 t APPLY upper(@t) AS u DIALECT 3 -> [1 [t ["x","y"] u X]]
    i * APPLY @m*2 AS y LIMIT 1 1 -> [4 [m 10 y 20]]
    i * APPLY @m -> -m: has no value, consider using EXISTS if applicable
    i * GROUPBY 1 @x -> -No such property `x`
    i * GROUPBY 1 @g SORTBY 1 @n -> -Property `n` not loaded nor in schema
    i * GROUPBY 0 REDUCE HLL 1 g -> -No such reducer: HLL
    i * FORMAT EXPAND -> -FORMAT EXPAND is not supported in FT.AGGREGATE
"""))  # fmt: skip
def test_pipelines(client, arguments, expected):
    assert shown(client.answer("FT.AGGREGATE", *arguments.split())).strip() == expected


def test_expressions(client):
    for text, expected in cases("""
        1/3 -> 0.333333333333
        2*3^2-1 -> 17
        -7.5%3 -> -1
        1/0 -> nan
        1||0&&0 -> 1
        !1==2 -> 1
        '10'<'9' && '10'>9 && 'a'!=1 && NULL<0 -> 1
        case(@n>5, 'a'+1, 'small') -> small
        substr('hello',1,-1) -> ell
        format('%s%%%s',1.5,NULL) -> 1.5%(null)
        split(' a, b;;c',',;') -> [a b c]
        contains('aaa','aa')+strlen('é') -> 4
        upper('é') -> É
        log(0) -> -inf
        geodistance('1,2',3,4) -> 314371.93
        timefmt(month(1700000000)) -> 2023-11-01T00:00:00Z
        parsetime('2020-01-02 04:34:05+01:30','%F %T%z') -> 1577934245
        parsetime('2020-13-02','%F') -> None
    """):
        assert shown(client.answer("FT.AGGREGATE", "i", "blue", "APPLY", text)[1][-1]) == expected, text


def test_dates_agree_with_the_c_library():
    form = b" ".join(WRITERS.keys() - {b"%s", b"%Z", b"%z"})
    for seconds in [*range(-(10**9), 5 * 10**9, 9_876_543), 951_782_400, 1_609_459_199, 1_609_459_200]:
        assert timefmt(float(seconds), form).decode() == time.strftime(form.decode(), time.gmtime(seconds))
        for whole in (b"%c", b"%Y %j %r"):
            assert parsetime(timefmt(float(seconds), whole), whole) == seconds


def test_random_expressions_give_a_value_or_an_error_reply():
    draw = random.Random(1)
    atoms = (
        b"0 -1 2.5 1e308 inf (0/0) NULL @a @b '' '1,2' '%s' '%F%' '\xff' split('a,b') ( , ' @ $p !1".split()
    )

    def text(depth):
        if not depth or draw.random() < 0.3:
            return draw.choice(atoms)
        parts = [text(depth - 1) for _ in range(draw.randint(1, 3))]
        if draw.random() < 0.4:
            return draw.choice([*OPERATORS, b"&&", b"||"]).join(parts)
        return draw.choice([*FUNCTIONS, b"exists", b"case"]) + b"(" + b",".join(parts) + b")"

    evaluated = 0
    for _ in range(12000):
        with contextlib.suppress(CommandError):
            scope = Scope({b"a": [1.0, b"2"], b"b": [None, MISSING]}, Budget(2))
            expression = Expression(text(2), {})
            if set(expression.names) <= set(scope.columns):
                assert set(map(type, expression.evaluate(scope, 2))) <= {float, bytes, tuple, type(None)}
                evaluated += 1
    assert evaluated > 3000


def test_limits(client):
    wide = ["APPLY", "split('" + "a," * 999 + "')", "AS", "p"]
    for words, message in (
        (["APPLY", "(" * 1000], b"nested at most"),
        (["APPLY", "1+" * 40000 + "1"], b"at most 65536 bytes"),
        (["APPLY", "format('%s%s',@t,@t)", "AS", "t"] * 60, b"format exceeds"),
        ([*wide, "GROUPBY", 3, "@p", "@p", "@p"], b"work limit"),
    ):
        assert message in client.answer("FT.AGGREGATE", "i", "blue", *words)
    assert client.answer("FT.AGGREGATE", "i", "blue", "APPLY", "1+" * 4999 + "1")[1][1] == b"5000"


def test_resp3(client):
    client.call("HELLO", 3)
    assert (
        client.call("FT.AGGREGATE", "i", "blue", "LOAD", 1, "n").raw.split()
        == (
            b"%5 +attributes *0 +total_results :1 +format +STRING +results *1 "
            b"%2 +extra_attributes %1 $1 n $1 3 +values *0 +warning *0"
        ).split()
    )


def test_an_index_filter_follows_changes(client):
    client.call("FT.CREATE", "f", "FILTER", "@m>1.7 && @__key!='d3'", "SCHEMA", "t", "TEXT")
    assert client.answer("FT.SEARCH", "f", "*", "NOCONTENT") == [1, b"d2"]
    client.call("HSET", "d2", "m", 1)
    client.call("HSET", "d4", "m", 5)
    assert client.answer("FT.SEARCH", "f", "*", "NOCONTENT") == [1, b"d4"]


def test_a_cursor_skips_deleted_keys_and_belongs_to_its_index(client):
    page, cursor = client.answer(*"FT.AGGREGATE i * LOAD 1 n WITHCURSOR COUNT 1".split())
    assert shown(page) == "[4 [n 1]]"
    client.call("DEL", "d2")
    client.call("HSET", "new", "n", 99)
    assert client.answer("FT.CURSOR", "READ", "j", cursor) == b"-Cursor not found, id: %d\r\n" % cursor
    assert shown(client.answer("FT.CURSOR", "READ", "i", cursor, "COUNT", 5)) == "[[4 [n 3] [n 4]] 0]"
    assert b"does not exist" in client.answer("FT.CURSOR", "DEL", "i", cursor)


@pytest.mark.parametrize(("count", "sizes"), [(2, [2, 2, 0]), (3, [3, 1]), (4, [4, 0]), (5, [4])])
def test_a_cursor_ends_with_a_short_page(client, count, sizes):
    page, cursor = client.answer(*"FT.AGGREGATE i * LOAD 1 n WITHCURSOR COUNT".split(), count)
    found = [len(page) - 1]
    while cursor:
        page, cursor = client.answer("FT.CURSOR", "READ", "i", cursor)
        found.append(len(page) - 1)
    assert found == sizes


def test_cursors_are_limited_and_expire():
    with gossamer.Server() as server:
        call = server.client().execute_command
        for line in SETUP.splitlines():
            call(*shlex.split(line))
        opening = "FT.AGGREGATE i * WITHCURSOR COUNT 1".split()
        cursors = [call(*opening)[1] for _ in range(128)]
        with pytest.raises(Exception, match="Too many cursors"):
            call(*opening)
        for _ in range(2):
            server.clock.shift(160)
            assert call("FT.CURSOR", "READ", "i", cursors[0])[1] == cursors[0]
        with pytest.raises(Exception, match="Cursor not found"):
            call("FT.CURSOR", "READ", "i", cursors[1])
        assert call(*opening)[1]


@pytest.mark.processes
def test_random_pipelines_give_the_rows_of_redis():
    draw = random.Random(5)
    functions = [
        "@n % 7",
        "floor(@m / 3) * @n",
        "strlen(@g) + @m",
        "dayofyear(@n * 999999)",
        "@m > 3 && @s != 'x'",
    ]
    reducers = (
        "COUNT 0,SUM 1 e,MIN 1 m,MAX 1 n,AVG 1 e,STDDEV 1 m,COUNT_DISTINCT 1 e,FIRST_VALUE 4 g BY n DESC"
    )
    with StackProcess() as server, server.client() as theirs:
        ours = new_client()
        commands = [SETUP.splitlines()[0].split()]
        for n in range(1, 80):
            tags = ["g", draw.choice(["a", "bb", "C"]), "s", draw.choice("xXyz")]
            commands.append(["HSET", n, "n", n, "m", draw.randint(-40, 40) / 4, *tags])
        for command in commands:
            assert ours.call(*command) == theirs.call(*command)
        for _ in range(300):
            words = ["FT.AGGREGATE", "i", draw.choice(["*", "@g:{a|c}", "@m:[0 8]"]), "LOAD", 2, "g", "m"]
            words += [
                "APPLY",
                draw.choice(functions),
                "AS",
                "e",
                "FILTER",
                draw.choice(["1", "@e > 0", "@g < 'b'"]),
            ]
            key = draw.choice(["@g", "@s", "@m"])
            if draw.random() < 0.6:
                words += ["GROUPBY", 1, key, "REDUCE", *draw.choice(reducers.split(",")).split()]
            words += [
                "SORTBY",
                2,
                key,
                draw.choice(["ASC", "DESC"]),
                *draw.choice([[], ["MAX", 30], ["LIMIT", 2, 5]]),
            ]
            assert ours.answer(*words)[1:] == theirs.call(*words).plain()[1:], words
