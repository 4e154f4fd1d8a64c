"""The default simulator run: a drawn configuration, with several features on one cluster."""
