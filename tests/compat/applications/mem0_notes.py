"""mem0 remembers its arguments. It notes Ann's best memory for "green tea", and what is left without it."""

import os
import sys
from pathlib import Path

from langchain_core.embeddings import Embeddings
from mem0 import Memory


class Counting(Embeddings):
    def embed_query(self, text):
        return [float(text.count("tea")), float(text.count("cat")), 0.1]

    def embed_documents(self, texts):
        return list(map(self.embed_query, texts))


url, *texts = sys.argv[1:]
store = {"collection_name": "memories", "embedding_model_dims": 3, "redis_url": url}
memory = Memory.from_config(
    {
        "vector_store": {"provider": "redis", "config": store},
        "embedder": {"provider": "langchain", "config": {"model": Counting()}},
    }
)
for text, user in zip(texts, ("ann", "ann", "bob"), strict=True):
    memory.add(text, user_id=user, infer=False)  # Without a language model.
best, *_ = memory.search("green tea", filters={"user_id": "ann"})["results"]
memory.delete(best["id"])
left = memory.get_all(filters={"user_id": "ann"})["results"]
Path(os.environ["APPLICATION_NOTES"]).write_text("".join(f"{each['memory']}\n" for each in [best, *left]))
