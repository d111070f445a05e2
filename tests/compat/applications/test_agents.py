"""Libraries for agents, and an object mapper, which search their state. The embeddings are made up."""

import operator
import subprocess
import sys
from pathlib import Path
from typing import Annotated, TypedDict

import pytest
import redis
from langchain_core.embeddings import Embeddings
from langchain_redis import RedisChatMessageHistory, RedisVectorStore
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt
from redis_om import Coordinates, Field, GeoFilter, HashModel, JsonModel, Migrator
from redisvl.extensions.message_history import MessageHistory
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.index import SearchIndex
from redisvl.query import AggregateHybridQuery, HybridQuery, TextQuery, VectorQuery, VectorRangeQuery
from redisvl.query.filter import Num, Tag
from redisvl.utils.vectorize import CustomVectorizer

from tests.compat.applications.trial import NODE_SOURCES
from tests.integration.cluster import REPOSITORY

pytestmark = pytest.mark.filterwarnings("ignore")  # The libraries warn about each other.


class State(TypedDict):
    steps: Annotated[list[str], operator.add]


def graph_with(saver, ran):
    def step(name):
        def run(_state):
            answer = interrupt("may I?") if name == "ask" else name
            ran.append(name)
            return {"steps": [answer]}

        return name, run

    builder = StateGraph(State).add_sequence([step(name) for name in ("plan", "ask", "act")])
    return builder.add_edge(START, "plan").compile(checkpointer=saver)


def test_a_graph_resumes_from_its_last_checkpoint_after_the_leader_is_killed(trial):
    *survivors, leader = trial.urls
    ran, thread = [], {"configurable": {"thread_id": "t-1"}}
    with RedisSaver.from_conn_string(leader) as saver:
        saver.setup()
        assert graph_with(saver, ran).invoke({"steps": []}, thread)["steps"] == ["plan"]
    trial.kill_leader()
    with RedisSaver.from_conn_string(survivors[1]) as saver:
        saver.setup()
        graph = graph_with(saver, ran)
        assert graph.invoke(Command(resume="yes"), thread) == {"steps": ["plan", "yes", "act"]}
        assert ran == ["plan", "ask", "act"]
        assert [each.metadata["step"] for each in graph.get_state_history(thread)] == [3, 2, 1, 0, -1]
        saver.delete_thread("t-1")
        assert saver.get_tuple(thread) is None


def embed(texts):
    return [[float(text.count(word)) for word in ("tea", "cat")] for text in texts]


def test_a_store_finds_items_by_namespace_and_by_meaning(trial):
    with RedisStore.from_conn_string(
        trial.url, index={"dims": 2, "embed": embed, "fields": ["text"]}
    ) as store:
        store.setup()
        store.put(("users", "u-1"), "drink", {"text": "likes coffee"})
        store.put(("users", "u-1"), "pet", {"text": "has a cat"})
        store.put(("teams", "a"), "drink", {"text": "tea"})
        trial.kill_leader()
        store.put(("users", "u-1"), "drink", {"text": "likes tea"})
        assert store.get(("users", "u-1"), "drink").value == {"text": "likes tea"}
        assert sorted(item.key for item in store.search(("users",))) == ["drink", "pet"]
        assert [(item.key, item.score) for item in store.search(("users",), query="cat")] == [
            ("pet", 1),
            ("drink", 0),
        ]
        assert store.list_namespaces() == [("teams", "a"), ("users", "u-1")]
        store.delete(("users", "u-1"), "drink")
        assert store.get(("users", "u-1"), "drink") is None and store.get(("teams", "a"), "drink")


def test_a_message_history_keeps_its_order(trial):
    history = MessageHistory("chat", session_tag="s-1", redis_url=trial.url)
    for number in range(8):
        if number == 4:
            trial.kill_leader()
        history.add_message({"role": "user", "content": f"message {number}"})
    assert history.get_recent(top_k=6, as_text=True) == [f"message {number}" for number in range(2, 8)]
    history.clear()
    assert history.messages == []


def test_vector_queries_with_filters(trial):
    vector = {"dims": 2, "algorithm": "hnsw", "distance_metric": "l2", "datatype": "float32"}
    fields = [{"name": "side", "type": "tag"}, {"name": "n", "type": "numeric"}]
    schema = {
        "index": {"name": "points", "prefix": "point", "storage_type": "json"},
        "fields": [*fields, {"name": "at", "type": "vector", "attrs": vector}],
    }
    index = SearchIndex.from_dict(schema, redis_url=trial.url)
    index.create()
    index.load([{"side": ("even", "odd")[n % 2], "n": n, "at": [n, 0]} for n in range(50)])
    trial.kill_leader()
    index = SearchIndex.from_existing("points", redis_url=trial.url)
    wanted = (Tag("side") == "odd") & (Num("n") > 9)
    nearest = index.query(VectorQuery([10, 0], "at", ["n"], filter_expression=wanted, num_results=2))
    assert [(each["n"], each["vector_distance"]) for each in nearest] == [("11", "1"), ("13", "9")]
    assert [
        each["n"] for each in index.query(VectorRangeQuery([0, 0], "at", ["n"], distance_threshold=4))
    ] == [*"012"]


@pytest.mark.parametrize("base", [HashModel, JsonModel])
def test_an_object_mapper_finds_its_models(trial, base):
    with redis.Redis.from_url(trial.url, decode_responses=True) as client:

        class Member(base, index=True):
            name: str = Field(index=True)
            age: int = Field(index=True, sortable=True)
            bio: str = Field(index=True, full_text_search=True)

            class Meta:
                database = client

        Migrator(conn=client).run()
        ann, bob, _ = [
            Member(name=name, age=age, bio=bio).save()
            for name, age, bio in (
                ("Ann-Li", 31, "plays chess"),
                ("Bob", 45, "plays drums"),
                ("Cy", 9, "reads"),
            )
        ]
        trial.kill_leader()
        assert Member.find(Member.name == "Ann-Li").all() == [ann]
        assert Member.find((Member.age > 30) & (Member.bio % "plays")).sort_by("-age").all() == [bob, ann]
        assert Member.find(~(Member.name == "Cy") & ((Member.age < 40) | (Member.name == "Cy"))).all() == [
            ann
        ]
        Member.delete(bob.pk)
        assert Member.find().count() == 2


TEXTS = ["she drinks green tea", "his cats sleep all day", "tea, tea and a cat"]


class Counting(Embeddings):
    """Counts words."""

    def embed_documents(self, texts):
        return [[*each, 0.1] for each in embed(texts)]

    def embed_query(self, text):
        return self.embed_documents([text])[0]


def test_an_object_mapper_finds_points(trial):
    with redis.Redis.from_url(trial.url, decode_responses=True) as client:

        class Store(JsonModel, index=True):
            at: Coordinates = Field(index=True)

            class Meta:
                database = client

        Migrator(conn=client).run()
        oslo, _ = [Store(at=at).save() for at in ((59.91, 10.75), (60.39, 5.32))]
        trial.kill_leader()
        near = GeoFilter(longitude=10.7, latitude=59.9, radius=10, unit="km")
        assert Store.find(Store.at == near).all() == [oslo]


def test_text_and_hybrid_queries(trial):
    vector = {"dims": 3, "algorithm": "flat", "distance_metric": "cosine", "datatype": "float32"}
    fields = [{"name": "text", "type": "text"}, {"name": "v", "type": "vector", "attrs": vector}]
    schema = {"index": {"name": "notes", "prefix": "note", "storage_type": "json"}, "fields": fields}
    index = SearchIndex.from_dict(schema, redis_url=trial.url)
    index.create()
    index.load([{"text": text, "v": Counting().embed_query(text)} for text in TEXTS])
    trial.kill_leader()

    def found(kind, *args, **options):
        return [
            each["text"]
            for each in index.query(kind(*args, return_fields=["text"], stopwords=None, **options))
        ]

    assert found(TextQuery, "drinking", "text") == TEXTS[:1]
    assert found(TextQuery, "tea", "text") == [TEXTS[2], TEXTS[0]]
    nearest = [TEXTS[1], TEXTS[2], TEXTS[0]]
    assert found(AggregateHybridQuery, "sleeping", "text", [0, 1, 0], "v") == nearest
    assert found(HybridQuery, "sleeping", "text", [0, 1, 0], "v", combination_method="LINEAR") == nearest


def test_a_router_chooses_the_nearest_route(trial):
    routes = [Route(name=name, references=[f"a {name}"], distance_threshold=0.2) for name in ("tea", "cat")]
    router = SemanticRouter("topics", routes, CustomVectorizer(Counting().embed_query), redis_url=trial.url)
    trial.kill_leader()
    assert [router(text).name for text in (*TEXTS[:2], "rain")] == ["tea", "cat", None]


def test_langchain_finds_documents_and_messages(trial):
    schema = [{"name": "owner", "type": "tag"}]
    store = RedisVectorStore(Counting(), index_name="notes", redis_url=trial.url, metadata_schema=schema)
    store.add_texts(TEXTS, [{"owner": name} for name in ("ann", "bob", "bob")])
    history = RedisChatMessageHistory("s-1", redis_url=trial.url)
    for text in TEXTS:
        history.add_user_message(text)
    trial.kill_leader()
    assert [each.page_content for each in store.similarity_search("tea", k=1)] == TEXTS[:1]
    [document] = store.similarity_search("tea", k=1, filter=Tag("owner") == "bob")
    assert document.page_content == TEXTS[2]
    assert [each["content"] for each in history.search_messages("drink")] == TEXTS[:1]


OWN_PACKAGES = {
    "mem0": ["mem0ai>=2.2", "langchain>=1.0", "redisvl<0.28"],
    "llama": [
        "--ignore-requires-python",
        "llama-index-vector-stores-redis>=0.9",
    ],  # It names only older ones.
}
"""Each needs another RedisVL than the others."""


@pytest.mark.parametrize(("name", "notes"), [("mem0", TEXTS[:2]), ("llama", TEXTS[1:])])
def test_a_library_finds_and_deletes_a_text(trial, tmp_path, name, notes):
    packages, program = REPOSITORY / "build" / f"applications-{name}", f"{name}_notes.py"
    if not packages.exists():
        install = ["pip", "install", "--quiet", "--target", packages, *OWN_PACKAGES[name]]
        subprocess.run([sys.executable, "-m", *install], check=True)
    environment = {"PYTHONPATH": str(packages), "MEM0_TELEMETRY": "False", "MEM0_DIR": str(tmp_path)}
    environment["OPENAI_API_KEY"] = "none"  # mem0 makes a client, and does not use it.
    trial.start(
        sys.executable,
        "-P",
        str(Path(__file__).with_name(program)),
        trial.url,
        *TEXTS,
        environment=environment,
    )
    trial.wait_for_notes(2)
    assert trial.notes() == notes


def test_langchain_js_finds_a_document(trial, node_path):
    program = str(NODE_SOURCES / "langchain.js")
    trial.start("node", program, trial.url, environment={"NODE_PATH": node_path, "TEXTS": "\n".join(TEXTS)})
    trial.wait_for_notes(2)
    assert trial.notes() == TEXTS[:2]
