"""What a reply shows: fields, highlights, explanations and profiles."""
