"""The manual's examples, and the libraries that are built on search, against the test kit."""

import operator
import re
import sys
import zlib
from pathlib import Path
from typing import Annotated, TypedDict

import pytest

import gossamer

DOCS = Path(__file__).parents[3] / "docs/reference"
needs_redisvl = pytest.mark.skipif(
    sys.version_info >= (3, 15), reason="RedisVL has no release for Python 3.15"
)


@pytest.mark.parametrize(
    "page", ["vector-search.md", "aggregation.md", "hybrid-search.md", "cluster-search.md"]
)
def test_the_example_of_a_page_runs(page):
    (example,) = re.findall(r"^```python\n(.*?)^```$", (DOCS / page).read_text("utf-8"), re.M | re.S)
    exec(example, {})


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setenv("LANGSMITH_TRACING_V2", "false")
    with gossamer.Server() as server:
        yield server


@pytest.fixture
def saver(server):
    from langgraph.checkpoint.redis import RedisSaver

    with RedisSaver.from_conn_string(server.url) as saver:
        saver.setup()
        yield saver


@pytest.fixture
def store(server):
    from langgraph.store.redis import RedisStore

    index = {"dims": 64, "embed": lambda texts: list(map(embed, texts)), "fields": ["text"]}
    with RedisStore.from_conn_string(server.url, index=index) as store:
        store.setup()
        yield store


def embed(text, **_):
    slots = [zlib.crc32(word.encode()) % 64 for word in text.split()]
    return [float(slots.count(slot)) for slot in range(64)]


class State(TypedDict):
    said: Annotated[list, operator.add]


@needs_redisvl
@pytest.mark.slow
def test_langgraph_resumes_a_thread_from_its_checkpoints(saver):
    from langgraph.graph import START, StateGraph

    builder = StateGraph(State).add_node("count", lambda state: {"said": [len(state["said"])]})
    graph = builder.add_edge(START, "count").compile(checkpointer=saver)
    one, other = ({"configurable": {"thread_id": name}} for name in ("thread-1", "thread-2"))
    graph.invoke({"said": ["a"]}, one)
    assert graph.invoke({"said": ["b"]}, other) == {"said": ["b", 1]}
    assert graph.invoke({"said": ["c"]}, one) == {"said": ["a", 1, "c", 3]}
    assert [each.metadata["step"] for each in graph.get_state_history(one)] == [4, 3, 2, 1, 0, -1]
    saver.delete_thread("thread-1")
    assert not list(saver.list(one)) and len(list(saver.list(other))) == 3


@needs_redisvl
def test_langgraph_stores_and_finds_memories(store, server):
    ada, bob = ("users", "ada"), ("users", "bob")
    store.put(ada, "food", {"text": "likes green tea"})
    store.put(ada, "work", {"text": "writes programs"}, ttl=10)
    store.put(bob, "food", {"text": "green tea"})
    assert store.get(ada, "food").value == {"text": "likes green tea"}
    assert [each.key for each in store.search(ada, query="green tea")] == ["food", "work"]
    assert store.list_namespaces() == [ada, bob]
    store.delete(ada, "food")
    server.clock.shift(601)
    assert [each.namespace for each in store.search(("users",))] == [bob]


@needs_redisvl
def test_the_semantic_cache_of_redisvl(server):
    from redisvl.extensions.cache.llm import SemanticCache
    from redisvl.utils.vectorize import CustomVectorizer

    cache = SemanticCache(
        redis_url=server.url, vectorizer=CustomVectorizer(embed), distance_threshold=0.2, ttl=600
    )
    cache.store("the capital of France", "Paris")
    assert [hit["response"] for hit in cache.check("capital of France")] == ["Paris"]
    assert cache.check("boil an egg") == []
    server.clock.shift(601)
    assert cache.check("capital of France") == []
    cache.disconnect()
