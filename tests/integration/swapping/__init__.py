"""Taking the place of a Redis, and giving it back."""
