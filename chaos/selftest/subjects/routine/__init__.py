"""The subject `routine`: deploys and other planned operations on a healthy cluster."""
