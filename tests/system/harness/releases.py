"""The release from which a fleet can be upgraded under traffic. Update it after each release."""

# 0.7.0
PREVIOUS_COMMIT = "252f2f4c"
