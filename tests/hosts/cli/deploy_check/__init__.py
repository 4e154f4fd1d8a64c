"""Deploying new code while work is pending."""
