"""The native library behind ``aspen.open``. Applications do not import this package."""

from pathlib import Path

LIBRARY = Path(__file__).absolute().with_name("libaspen_embedded.so")
