"""A checkpointer and a store for LangGraph. See `docs/langgraph.md`."""
