"""The differential tests, through `respraft proxy` and three real nodes.

`pytest --proxy steady` or `--proxy changing` runs the tests that have the fixture `proxied` in this way.
"""
