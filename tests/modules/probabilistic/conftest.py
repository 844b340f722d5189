from support.twins import seed, stack, twins  # noqa: F401
