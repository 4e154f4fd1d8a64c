"""A checkpointer and a store for LangGraph. See `docs/guide/langgraph.md`."""
