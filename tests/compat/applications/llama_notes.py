"""llama-index stores its arguments, and notes the nearest to "cat", before and after a deletion."""

import os
import sys
from pathlib import Path

from llama_index.core import Document, MockEmbedding, StorageContext, VectorStoreIndex
from llama_index.vector_stores.redis import RedisVectorStore


class Counting(MockEmbedding):
    def _get_text_embedding(self, text):
        return [float(text.count("tea")), float(text.count("cat")), *[0.001] * 1534]

    _get_query_embedding = _get_text_embedding


url, *texts = sys.argv[1:]
index = VectorStoreIndex.from_documents(
    [Document(text=text) for text in texts],
    StorageContext.from_defaults(vector_store=RedisVectorStore(redis_url=url)),
    embed_model=Counting(embed_dim=1536),
)
for _ in range(2):
    [best] = index.as_retriever(similarity_top_k=1).retrieve("cat")
    index.delete_ref_doc(best.node.ref_doc_id)
    with Path(os.environ["APPLICATION_NOTES"]).open("a", encoding="utf-8") as notes:
        notes.write(f"{best.text}\n")
