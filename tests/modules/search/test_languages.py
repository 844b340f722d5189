"""Case, patterns, stop words, synonyms and highlighting beyond English; line breaks."""

import shutil
from pathlib import Path

import pytest

import gossamer
from gossamer.modules.search.schema import LANGUAGES
from support.in_process.engines import new_client


def indexed(language, *texts, options=()):
    client = new_client()
    client.call("FT.CREATE", "i", "LANGUAGE", language, *options, "SCHEMA", "t", "TEXT", "g", "TAG")
    for key, text in zip("abcdef", texts, strict=False):
        client.call("HSET", key, "t", text, "g", text)
    return client


def found(client, query, *options):
    reply = client.call("FT.SEARCH", "i", query, "NOCONTENT", "DIALECT", 2, *options).plain()
    assert isinstance(reply, list), reply
    return b"".join(sorted(reply[1:])).decode()


def marked(client, query, *options):
    reply = client.call("FT.SEARCH", "i", query, "RETURN", 1, "t", "HIGHLIGHT", *options).plain()
    return reply[2][1].decode()


SPELLINGS = [
    ("greek", "ΟΔΟΣ", "οδός"),
    ("greek", "ΟΔΟΣΤΡΩΜΑ", "οδόστρωμα"),
    ("english", "ΟΔΟΣΤΡΩΤΗΡΑΣ", "οδοστρωτηρας"),
    ("turkish", "İstanbul", "istanbul"),
    ("turkish", "ISPARTA", "ısparta"),
    ("turkish", "IŞIKLAR", "ışıklar"),
    ("turkish", "LINUX", "linux"),
    ("english", "İZMİR", "izmir"),
    ("german", "STRASSE", "Straße"),
    ("armenian", "ԵՐԵՎԱՆ", "Երևան"),
    ("russian", "МОСКВА", "москва"),
    ("french", "E\u0301COLES", "écoles"),
]


@pytest.mark.parametrize(("language", "upper", "lower"), SPELLINGS)
def test_case_is_ignored_in_every_kind_of_term(language, upper, lower):
    client = indexed(language, upper, lower, "other")
    for word in (upper, lower):
        patterns = [f"{word[:4]}*", f"*{word[-3:]}", f"*{word[1:-1]}*"] if "\u0301" not in word else []
        for query in [word, f'"{word}"', *patterns]:
            assert found(client, query) == found(client, f"@g:{{{query}}}") == "ab", query
        assert found(client, f"%{word}x%") == "ab"
        assert marked(client, word, "INKEYS", 1, "a") == f"<b>{upper}</b>"
        assert marked(client, word, "INKEYS", 1, "b") == f"<b>{lower}</b>"
    client.call("FT.SUGADD", "s", upper, 1)
    assert client.call("FT.SUGGET", "s", lower[:4]).plain() == [upper.encode()]
    client.call("FT.SYNUPDATE", "i", "group", lower, "other")
    assert (found(client, "other"), found(client, upper)) == ("abc", "abc")
    stopping = indexed(language, upper, lower, options=("STOPWORDS", 1, lower))
    assert found(stopping, upper) == found(stopping, f"{lower[:4]}*") == ""


@pytest.mark.parametrize("language", [each.decode() for each in LANGUAGES])
def test_every_language_finds_words_of_any_script(language):
    words = ["Running", "Книгами", "المكتبات", "पुस्तकालय", "புத்தகங்கள்", "ביבליאָטעק", "图书馆员"]
    client = indexed(language, " ".join(words))
    for word in words:
        for query in (word.upper(), f"{word[:3]}*", f"*{word[-3:]}", f"*{word[1:3]}*", f"%{word[:-1]}%"):
            assert found(client, query) == "a", query


def test_turkish_keeps_its_two_letters_apart_and_tags_are_listed_as_written():
    client = indexed("turkish", "ılık", "ilik", "KITAPLARI", "IŞIK,ACTIVE")
    assert (found(client, "ılık"), found(client, "ilik"), found(client, "@g:{ılık}")) == ("a", "b", "a")
    values = client.call("FT.TAGVALS", "i", "g").plain()
    assert {each.decode() for each in values} == {"ılık", "ilik", "kitaplari", "ışık", "active"}
    client = indexed("greek", "ΟΔΟΣ", "οδός")
    assert client.call("FT.TAGVALS", "i", "g").plain() == ["οδος".encode(), "οδός".encode()]
    client.call("DEL", "a")
    assert client.call("FT.TAGVALS", "i", "g").plain() == ["οδός".encode()]


def test_chinese_patterns_stop_words_synonyms_and_highlighting():
    texts = "我喜欢北京大学的秋天", "南京在北方", "新的iPhone手机“很好”", "买电脑"
    client = indexed("chinese", *texts, options=("STOPWORDS", 1, "的"))
    for query in ("北京*", "*北京*", "*大学", "w'北?大*'", "%北京太学%", "大学的秋天", '"北京 大学"'):
        assert found(client, query) == "a", query
    assert (found(client, "北*"), found(client, "京北*"), found(client, "*phone手*")) == ("ab", "", "c")
    assert found(client, "新的ip*") == found(client, "iph*") == found(client, "@g:{新的*}") == "c"
    client.call("FT.SYNUPDATE", "i", "group", "电脑", "计算机", "PC")
    assert found(client, "计算机") == found(client, "pc") == "d"
    assert marked(client, "北京*") == "我喜欢<b>北京</b>大学的秋天"
    assert marked(client, "iphone 很好") == "新的<b>iPhone</b>手机“<b>很好</b>”"
    assert marked(client, "北京", "SUMMARIZE", "LEN", 2) == "喜欢<b>北京</b>大学... "


def test_dutch_has_the_stems_of_redis_stack():
    client = indexed("dutch", "lopen", "gelopen", "loop")
    assert found(client, "lopen") == "ac"


def test_line_breaks_divide_words_only_on_request():
    client = indexed("english", "name: Alice\r\nscore: 85")
    client.engine.config.attach(client.engine.limits)  # as a server does
    assert (found(client, "alice"), found(client, "alicescore")) == ("", "a")
    client.call("CONFIG", "SET", "search-split-lines", "yes")
    assert (found(client, '"alice\nscore"'), found(client, "alicescore")) == ("a", "")
    assert marked(client, "score") == "name: Alice\r\n<b>score</b>: 85"


def test_errors_name_the_choices():
    client = indexed("english")
    assert b"portuguese" in client.answer("FT.CREATE", "j", "LANGUAGE", "polish", "SCHEMA", "t", "TEXT")
    assert b"portuguese" in client.answer("FT.SEARCH", "i", "*", "LANGUAGE", "polish")
    client.call("JSON.SET", "j", "$", '{"größe":1}')
    assert b"['name']" in client.answer("JSON.GET", "j", "$.größe")


def test_an_index_of_the_last_release_loads_completely(tmp_path):
    shutil.unpack_archive(Path(__file__).parents[2] / "data" / "released" / "embedded.zip", tmp_path)
    with gossamer.Server(dir=tmp_path, appendonly=True) as server:
        for query, count in {"οδός": 1, "δρόμος": 1, "@g:{οδος}": 1, "istanbul": 1, "της*": 0}.items():
            assert server.execute("FT.SEARCH", "i", query, "LIMIT", 0, 0) == [count], query
        assert server.execute("FT.SUGLEN", "sug") == 5
