"""The nemesis: schedules faults, injects them, and checks that they had an effect."""
