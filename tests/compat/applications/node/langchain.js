// LangChain.js stores the lines of TEXTS, and notes the nearest to "tea" and to "cat".
const { RedisVectorStore } = require("@langchain/redis");
const { createClient } = require("redis");
const { note, urls } = require("./notes");

const texts = process.env.TEXTS.split("\n");
const embed = (text) => [...["tea", "cat"].map((word) => text.split(word).length - 1), 0.1];
const embeddings = { embedQuery: async (text) => embed(text), embedDocuments: async (all) => all.map(embed) };

(async () => {
  const redisClient = await createClient({ url: urls[0] }).connect();
  const store = await RedisVectorStore.fromTexts(texts, {}, embeddings, { redisClient, indexName: "notes" });
  for (const word of ["tea", "cat"]) note((await store.similaritySearch(word, 1))[0].pageContent);
  await redisClient.close();
})();
