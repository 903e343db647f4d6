"""One lab as everybody sees it who looks: followed as its facts are recorded, drawn as scenes, and acted upon."""
