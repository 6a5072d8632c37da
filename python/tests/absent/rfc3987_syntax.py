"""Hides an optional package from dbt and Feast, which do not depend on it.

If jsonschema finds it, it compiles grammars for seconds in each process. Only the validation of exports needs them.
"""

raise ImportError("hidden by the tests")
