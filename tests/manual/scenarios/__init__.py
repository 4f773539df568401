"""The scenarios, by subject. `run` imports every module here."""
