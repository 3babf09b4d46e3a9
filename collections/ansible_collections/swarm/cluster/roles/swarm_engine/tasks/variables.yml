---
# Importing this file makes the role's variables available.
[]
