"""An assistant that finds notes with langchain-redis, and keeps its state with the checkpointer of langgraph."""

import operator
from typing import Annotated, TypedDict

from langchain_core.embeddings import Embeddings
from langchain_redis import RedisConfig, RedisVectorStore
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from redis import Redis
from redisvl.query.filter import Tag
from words import NOTES, URL, embed


class Words(Embeddings):
    def embed_documents(self, texts):
        return [embed(text) for text in texts]

    def embed_query(self, text):
        return embed(text)


class State(TypedDict):
    question: str
    answers: Annotated[list[str], operator.add]


client = Redis.from_url(URL)
config = RedisConfig(index_name="library", redis_client=client, metadata_schema=[{"name": "topic", "type": "tag"}])
store = RedisVectorStore(Words(), config=config)
store.add_texts([text for text, *_ in NOTES], [{"topic": topic} for _, topic, _ in NOTES])
(note, distance), *_ = store.similarity_search_with_score("the cat sleeps", k=2, filter=Tag("topic") == "food")
assert (note.page_content, note.metadata["topic"]) == (NOTES[3][0], "food") and 0 < distance < 1
assert len(store.max_marginal_relevance_search("the cat", k=2, fetch_k=4)) == 2


def new_assistant():
    saver = RedisSaver(redis_client=client)
    saver.setup()
    graph = StateGraph(State)
    graph.add_node("find", lambda state: {"answers": [store.similarity_search(state["question"], k=1)[0].page_content]})
    return graph.add_edge(START, "find").compile(checkpointer=saver)


thread = {"configurable": {"thread_id": "first"}}
new_assistant().invoke({"question": "who barks"}, thread)
assistant = new_assistant()
assert assistant.invoke({"question": "flour"}, thread)["answers"] == [NOTES[1][0], NOTES[2][0]]
assert len(list(assistant.get_state_history(thread))) == 6
assistant.checkpointer.delete_thread("first")
assert assistant.get_state(thread).values == {}
