"""How hosts find each other, form a cluster, join it and leave it."""
