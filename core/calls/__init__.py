"""What all public calls share: retries, admission control and pages."""
