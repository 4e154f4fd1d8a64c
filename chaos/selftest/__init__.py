"""The equipment with which quorate tests itself. Only the command line imports it."""
