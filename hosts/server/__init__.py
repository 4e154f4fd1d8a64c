"""The admin API, which serves the operations of `hosts/operations` over HTTP and to clients."""
