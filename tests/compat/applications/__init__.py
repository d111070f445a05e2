"""Real applications on three nodes, unchanged. The leader is killed while they work.

Each test module is one application. What its worker processes import is in a module beside it. `make
applications` installs all applications and runs these tests. `make test-all` runs those in `conftest.ALWAYS`.
docs/recipes.md has the results.
"""
