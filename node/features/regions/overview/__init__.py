"""All regions in one answer: `sight.py` finds out, `picture.py` puts it together, `render.py` makes JSON of it."""
