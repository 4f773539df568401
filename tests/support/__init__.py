"""What all process tests share. It needs only the standard library.

A script reaches it with this line before its imports, and the modules that the script imports need none:

    sys.path.append(str(Path(__file__).resolve().parents[1]))

Never: imports a suite, or signals a process that it did not start.
"""
