"""What travels with messages, and what is seen of their handling."""
