"""The commands and stored types of search."""

from gossamer.modules.declaration import (
    READ_KEY,
    WRITE_KEY,
    AuxType,
    DataType,
    KeySpec,
    Module,
    ModuleCommand,
    command,
)

INDEXES = AuxType(b"ft_index0", 23, "codec:IndexCodec", "catalog:Catalog", other_versions=(21, 24))
DICTIONARIES = AuxType(
    b"scdtype00", 1, "dictionaries:DictionariesCodec", "dictionaries:Dictionaries", after_keys=True
)
SUGGESTIONS = DataType(b"trietype0", 1, "suggestions:SuggestionsCodec")

_ADDS = "write denyoom"
_CREATE = (
    "index [ON HASH|JSON] [PREFIX count prefix ...] [option ...] SCHEMA field [AS name] type [option ...]"
)
_ALTER = "index [SKIPINITIALSCAN] SCHEMA ADD field type [option ...]"
_QUERY = "index query [option ...]"


# The queries that span the shards of a cluster. So does every write without a key.
_ACROSS_SHARDS = {
    "search": "searching:search",
    "aggregate": "aggregating:aggregate",
    "hybrid": "aggregating:hybrid",
    "cursor": "cursors:cursor",
    "profile": "inspection:profile",
    "info": "inspection:info",
    "tagvals": "inspection:tag_values",
    "get": "inspection:get_documents",
    "mget": "inspection:get_documents",
    "spellcheck": "inspection:spellings",
}


def _library_of_fields(argv: list[bytes]) -> str:
    """Judged without parsing. A wrong answer costs only time or memory. Shapely imports NumPy."""
    words = b" ".join(argv).upper().partition(b" SCHEMA ")[2] + b" "
    if b" GEOSHAPE " in words:
        return "shapely"
    return "numpy" if b" VECTOR FLAT " in words or b" VECTOR HNSW " in words else ""


def _keyless(
    name: str, handler: str, arity: int, flags: str, syntax: str, summary: str, categories: str = "search"
) -> ModuleCommand:
    across = "changing:define" if flags.startswith("write") else _ACROSS_SHARDS.get(name)
    in_cluster = f"shards.{across}" if across else ""
    finder = _library_of_fields if handler in ("management:create", "management:alter") else None
    return command(
        "ft." + name, handler, arity, flags, categories, (), syntax, summary, None, (), in_cluster, finder
    )


def _drop(name: str, syntax: str, summary: str) -> ModuleCommand:
    return _keyless(name, "management:drop", -2, "write", syntax, summary, "search dangerous")


# fmt: off
_INDEX_COMMANDS = (
    _keyless("create", "management:create", -5, _ADDS, _CREATE, "Creates an index."),
    _keyless("_createifnx", "management:create", -5, _ADDS, _CREATE, "Creates an index unless it exists."),
    _keyless("alter", "management:alter", -5, _ADDS, _ALTER, "Adds fields to an index."),
    _keyless("_alterifnx", "management:alter", -5, _ADDS, _ALTER, "Adds the fields that an index lacks."),
    _drop("dropindex", "index [DD]", "Drops an index; with DD, also its documents."),
    _drop("_dropindexifx", "index [DD]", "Drops an index if it exists."),
    _drop("drop", "index [KEEPDOCS]", "Drops an index and its documents."),
    _drop("_dropifx", "index [KEEPDOCS]", "FT.DROP if the index exists."),
    command("ft.del", "management:delete_document", -3, "write", "search", (KeySpec("RM delete", index=2),),
            "index key [DD]", "Deletes a document."),
    _keyless("aliasadd", "management:alias_add", 3, _ADDS, "alias index", "Gives an index another name."),
    _keyless("_aliasaddifnx", "management:alias_add", 3, _ADDS, "alias index", "Adds an alias unless it exists."),
    _keyless("aliasupdate", "management:alias_update", 3, _ADDS, "alias index", "Adds or moves an alias."),
    _keyless("aliasdel", "management:alias_delete", 2, "write", "alias", "Removes an alias."),
    _keyless("_aliasdelifx", "management:alias_delete", 2, "write", "alias", "Removes an alias if it exists."),
    _keyless("aliaslist", "inspection:list_aliases", 2, "readonly", "index", "Lists the aliases of an index."),
    _keyless("_aliaslist", "inspection:list_all_aliases", 1, "readonly", "", "Lists every alias with its index."),
    _keyless("synupdate", "management:synonym_update", -4, _ADDS, "index group [SKIPINITIALSCAN] word [word ...]",
             "Adds words to a synonym group."),
    _keyless("syndump", "inspection:synonym_dump", 2, "readonly", "index", "Lists words with their synonym groups."),
    _keyless("search", "searching:search", -3, "readonly", _QUERY, "Returns the documents that match a query."),
    _keyless("explain", "results.explain:explain", -3, "readonly", _QUERY, "Shows how a query is parsed."),
    _keyless("explaincli", "results.explain:explain", -3, "readonly", _QUERY,
             "Shows how a query is parsed, line by line."),
    _keyless("profile", "results.profiling:profile", -5, "readonly",
             "index SEARCH|AGGREGATE [LIMITED] QUERY query [option ...]", "Runs a query and reports its work."),
    _keyless("info", "inspection:info", -2, "readonly", "index [option ...]", "Describes an index."),
    _keyless("_list", "inspection:list_indexes", 1, "readonly", "", "Lists the indexes."),
    _keyless("tagvals", "inspection:tag_values", 3, "readonly", "index field", "Lists the tags of a field."),
    _keyless("get", "inspection:get_documents", 3, "readonly", "index document", "Returns an indexed document."),
    _keyless("mget", "inspection:get_documents", -3, "readonly", "index document [document ...]",
             "Returns indexed documents."),
    _keyless("config", "configuration:config", -3, "admin", "GET|SET option [value]", "Reads or sets a search option."),
    _keyless("debug", "inspection:debug", -2, "admin", "TTL index", "Returns the seconds left to a temporary index."),
    _keyless("aggregate", "aggregate.command:aggregate", -3, "readonly", "index query [step ...] [option ...]",
             "Groups, transforms and sorts the documents that match a query."),
    _keyless("hybrid", "hybrid.command:hybrid", -7, "readonly",
             "index SEARCH query VSIM @field $vector [option ...] [COMBINE RRF|LINEAR count ...] [step ...]",
             "Combines the results of a text query and a vector query."),
    _keyless("cursor", "aggregate.command:cursor", -4, "readonly", "READ|DEL index cursor [COUNT count]",
             "Reads or closes the cursor of an aggregation."),
)
_WORD_COMMANDS = (
    _keyless("spellcheck", "spellcheck:spellcheck", -3, "readonly",
             "index query [DISTANCE distance] [TERMS INCLUDE|EXCLUDE dictionary]", "Suggests spellings for a query."),
    _keyless("dictadd", "dictionaries:dictadd", -3, _ADDS, "dictionary word [word ...]", "Adds words to a dictionary."),
    _keyless("dictdel", "dictionaries:dictdel", -3, "write", "dictionary word [word ...]",
             "Removes words from a dictionary."),
    _keyless("dictdump", "dictionaries:dictdump", 2, "readonly", "dictionary", "Lists the words of a dictionary."),
    command("ft.sugadd", "suggestions:sugadd", -4, _ADDS, "search", WRITE_KEY,
            "key text weight [INCR] [PAYLOAD payload]", "Adds a suggestion for autocompletion."),
    command("ft.sugget", "suggestions:sugget", -3, "readonly", "search", READ_KEY,
            "key prefix [FUZZY] [MAX count] [TRIM] [WITHSCORES] [WITHPAYLOADS]", "Completes a prefix."),
    command("ft.sugdel", "suggestions:sugdel", 3, "write", "search", WRITE_KEY, "key text", "Removes a suggestion."),
    command("ft.suglen", "suggestions:suglen", 2, "readonly", "search", READ_KEY, "key", "Counts suggestions."),
)
# fmt: on

MODULE = Module(
    b"search",
    21005,
    __package__,
    extra="search",
    types=(SUGGESTIONS,),
    aux=(INDEXES, DICTIONARIES),
    commands=_INDEX_COMMANDS + _WORD_COMMANDS,
)
