"""A key has one value, at every consistency level: agents and stores compared with a dict."""
